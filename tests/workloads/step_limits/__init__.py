"""Rate limits and large results of functions."""
