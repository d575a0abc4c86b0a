"""Programs in other languages read mail by IMAP, and call both HTTP APIs: `make test-libraries`."""
