-- compat: 119

-- Only functions change, so release 1.3 must not install its own again.
SELECT 1;
