--
-- From 0.10.0 to 0.11.0
--

-- No table changes.
