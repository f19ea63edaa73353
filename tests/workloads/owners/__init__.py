"""The owners of limits, queues and schedules."""
