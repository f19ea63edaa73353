"""What the stores of SQLAlchemy and Django both do on MySQL and MariaDB. It imports neither."""

# Selects the isolation level of a relay's connection. READ COMMITTED sees no uncommitted rows, and
# locks no gaps between rows. But a server that logs statements refuses all writes at that level.
# REPEATABLE READ locks a gap only if another relay has deleted the row. It waits for no other row.
ISOLATION_LEVEL_QUERY = (
    "SELECT IF(@@log_bin AND @@binlog_format = 'STATEMENT', 'REPEATABLE READ', 'READ COMMITTED')"
)
