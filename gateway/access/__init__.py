"""Access control: tokens that grant roles and access to queues, and TLS for HTTP."""
