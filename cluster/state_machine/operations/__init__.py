"""Operations: purges and other actions on many tasks, which take several log entries."""
