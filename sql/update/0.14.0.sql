--
-- From 0.14.0 to 0.15.0
--

-- No table changes.
