--
-- From 0.6.0 to 0.7.0
--

-- No column changes.  parts/82_index_update.sql replaces an index, since that must follow the views.
