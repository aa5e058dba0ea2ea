"""Advice that depends on more than one check: ``fixes.advise`` adapts each fix, and ``last_line`` chooses one."""
