ALTER TABLE domains ADD main_domain text COLLATE "C", ADD is_served boolean NOT NULL DEFAULT true,
                    ADD is_customer boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN domains.main_domain IS 'For an alias domain. The home reports this and the next two columns.';
CREATE INDEX domains_by_main_domain ON domains (main_domain) WHERE main_domain IS NOT NULL;
