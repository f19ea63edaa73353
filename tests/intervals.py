"""The interval for a schedule that must not become due during a test.

Intervals count from the Unix epoch, not from the creation of the schedule. So a daily schedule is
due at midnight UTC, even if a test created it a moment earlier.
"""

DECADE = 315_360_000  # Seconds. No schedule can have a longer interval.
