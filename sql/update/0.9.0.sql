--
-- From 0.9.0 to 0.10.0
--

-- No table changes.
