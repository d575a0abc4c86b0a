"""What users do with their own accounts over HTTP. Administrators use the same functions for any account."""
