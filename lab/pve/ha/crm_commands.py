"""The verbs of the commands that `ha-manager` queues for the CRM."""

MIGRATE, RELOCATE, STOP = "migrate", "relocate", "stop"
ENABLE, DISABLE = "enable-node-maintenance", "disable-node-maintenance"
DISARM, ARM = "disarm-ha", "arm-ha"
