--
-- From 0.12.0 to 0.13.0
--

-- No table changes.
