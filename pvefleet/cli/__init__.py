"""The command line: tasks, common options, consent and completion. Implements the ``run.*`` commands."""
