--
-- From 0.5.0 to 0.6.0
--

-- No table changes.
