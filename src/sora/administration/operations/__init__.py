"""The operations of administration. `table` lists all of them."""
