"""Move guests between working nodes: ``guest.migrate``, ``switchover``, ``failback`` and ``ha.migrate``."""
