"""The store: values by bucket and key, with versions and lifetimes."""
