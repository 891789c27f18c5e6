--
-- From 0.13.0 to 0.14.0
--

-- No table changes.
