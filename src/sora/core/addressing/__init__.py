"""Mail addresses, the senders that rules name, and the parameters of an envelope."""
