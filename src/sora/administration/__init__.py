"""The operations and rules of administration, which the HTTP API, the admin page and the commands share."""
