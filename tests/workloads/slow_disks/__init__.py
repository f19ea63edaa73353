"""Leaders with slow disks."""
