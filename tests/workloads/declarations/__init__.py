"""Workers of several versions, which put their declarations in force."""
