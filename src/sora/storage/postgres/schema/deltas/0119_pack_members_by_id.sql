-- compat: 117

-- Only a function changes: `record_pack` finds its bodies by their ids.
SELECT 1;
