"""The ``replication.*`` commands, and the steps with which other features run or change a replication job."""
