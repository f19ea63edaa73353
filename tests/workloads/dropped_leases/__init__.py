"""Workers that drop their leases, and workers that only stall."""
