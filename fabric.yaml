tasks:
  executor_class: pvefleet.cli.executor.FleetExecutor
load_ssh_configs: false
