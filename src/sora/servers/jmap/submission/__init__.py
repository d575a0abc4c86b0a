"""The methods that send mail: identities, submissions and read receipts."""
