"""What bulk actions and deletions do to the descendants of workflows."""
