--
-- From 0.6.0 to 0.7.0
--

-- No table changes.
