--
-- From 0.16.0 to 0.17.0
--

-- No table changes.
