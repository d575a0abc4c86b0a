-- compat: 113

-- Only functions change: each event of the change feed has a sender of its own.
SELECT 1;
