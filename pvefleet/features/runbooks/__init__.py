"""The ``runbook.*`` commands: parse, run, print, lint and rehearse runbooks, and the disaster recovery drill."""
