"""The command line `quorate`, and what only its commands need."""
