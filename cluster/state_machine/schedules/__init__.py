"""Schedules, which submit tasks periodically, according to a cron expression or an interval."""
