"""Which modules own the limits, the settings of queues and the schedules that code declares."""
