-- compat: 14
-- Earlier programs kept the row of a large body whose delivery was refused, but deleted its object. A sender's retry
-- must not join that row. So bodies that wait for the collector leave their dedup scope.

UPDATE bodies AS b SET scope = 'unused/' || b.id
 WHERE b.condemned_at IS NOT NULL AND b.stored
   AND NOT EXISTS (SELECT FROM messages AS m WHERE m.body_id = b.id)
   AND NOT EXISTS (SELECT FROM tombstones AS t WHERE t.body_id = b.id)
   AND NOT EXISTS (SELECT FROM burials AS x WHERE x.bodies @> ARRAY[b.id])
   AND NOT EXISTS (SELECT FROM outbox AS o WHERE o.body_id = b.id);
