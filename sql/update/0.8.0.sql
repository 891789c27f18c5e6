--
-- From 0.8.0 to 0.9.0
--

-- No table changes.
