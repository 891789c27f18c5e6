--
-- From 0.4.0 to 0.5.0
--

-- No table changes.
