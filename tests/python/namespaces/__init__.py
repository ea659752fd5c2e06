"""Scoped tokens against every operation, and quotas."""
