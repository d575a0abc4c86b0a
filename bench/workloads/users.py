"""The numbers of the users that each workload signs in as or delivers to."""

DELIVERY_USERS = range(1, 33)
MIXED_USERS = range(17, 25)
PHONE_USERS = range(41, 49)
BIG_MAILBOX_USER = 49
BULK_USER = 50
CHANGE_USERS = range(51, 59)
LARGE_MAILBOX_USER = 59
NOTIFIED_USER = 60
PING_USER = 61
"""Sends NOOPs while others keep the server busy."""
STORED_SIZE_USER = 62
SEARCHED_ACCOUNT_USER = 64
CLICKING_USER = 63
LARGE_PHONE_USERS = {1_000: range(65, 73), 10_000: range(73, 81), 100_000: range(81, 82)}
"""By the number of messages in their inboxes."""
NEIGHBOUR_USER = 33
BUSY_USERS = range(34, 41)
DAY_USER = 82
"""Is created for the workloads of a person's day."""
FIRST_IDLE_USER = 1001
"""The first of the users with idle sessions, who are created for that workload."""
