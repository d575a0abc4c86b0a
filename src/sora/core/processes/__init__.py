"""What processes and nodes tell each other: events, requests and readiness."""
