"""Health, problems and metrics while agents fail and disks fill up."""
