"""The files that `quorate chaos exercise` hands out. Each has a function that is wrong."""
