"""The statistics, with their counts of refused starts."""
