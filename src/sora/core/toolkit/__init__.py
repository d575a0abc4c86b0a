"""General building blocks that know nothing of mail: values, caches, a circuit breaker, and work in slices."""
