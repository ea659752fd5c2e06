"""Scheduled backups and restores, with SeaweedFS as the S3 server."""
