"""Operate Proxmox VE clusters over SSH with their native commands."""

import sys
from pathlib import Path

# Fabric's loader adds fabfile/ itself to sys.path, but parsers/ and pvefleet/ are in its parent directory.
# An ordinary import changes nothing.
_LOADED_BY_FABRIC = str(Path(__file__).parent) in sys.path
if _LOADED_BY_FABRIC:
    sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
    from pvefleet.cli.process import set_up_process

    set_up_process()

from invoke import Collection

from pvefleet.cli.parser_hooks import hook_stock_program
from pvefleet.cli.scope import Targets
from pvefleet.cli.task import fleet
from pvefleet.cli.task_list import collection_of

# Relative, because pvefleet.api imports this package under another name.
from . import (
    cluster,
    cluster_certificates,
    cluster_corosync,
    cluster_members,
    cluster_qdevice,
    guest,
    ha,
    ha_rules,
    node,
    replication,
    run,
    runbook,
    snapshot,
)


@fleet(targets=Targets.NONE, local=True)
def emergency(_):
    """List the commands for an emergency."""
    from pvefleet.cli.help.emergency_and_explain import EmergencyReport

    return EmergencyReport()


@fleet(
    read_only=True,
    targets=Targets.NONE,
    local=True,
    positional=("code",),
    help={"code": "A finding code, or a prefix of one."},
)
def explain(_, code):
    """Explain a finding code and its fix.

    Reports show the code next to each finding. A prefix lists all matching codes.
    Exit codes: 0 found, 2 unknown code.

      pvefleet explain NOD-E-0001
      pvefleet explain QUO
    """
    from pvefleet.cli.help.emergency_and_explain import explain_code

    return explain_code(code)


@fleet(targets=Targets.NONE, local=True, positional=("shell",), help={"shell": "bash, zsh or fish."})
def completion(_, shell):
    """Print a shell completion script.

    Completes commands, options, nodes, guests, snapshots and runs. The names come
    from hosts.toml and from earlier reports; no node is contacted.

      eval "$(pvefleet completion bash)"
    """
    from pvefleet.cli.completion_scripts import completion_script_for

    return completion_script_for(shell)


@fleet(targets=Targets.NONE, local=True)
def alert_rules(_):
    """Print alert rules for Prometheus.

    The rules use the metrics of cluster.check --prometheus and of the agent. Add
    the file to rule_files in prometheus.yml. No node is contacted.

      pvefleet alert-rules > /etc/prometheus/pvefleet-alerts.yml
    """
    from pvefleet.features.status import metrics_command

    return metrics_command.alert_rules()


@fleet(
    targets=Targets.NONE,
    local=True,
    json_alone=True,
    positional=("parser",),
    help={"parser": "The parser name; ? lists all parsers."},
)
def parse(_, parser):
    """Convert native output or a file to JSON.

    For scripts. Reads standard input and contacts no node.
    Exit codes: 0 done, 2 unknown parser, 13 unparsable input.

      pvefleet parse guest_conf </etc/pve/qemu-server/100.conf
      corosync-quorumtool -s | pvefleet parse corosync_quorumtool
    """
    from pvefleet.cli.parse_command import parse_stdin

    return parse_stdin(parser)


ns = Collection(
    collection_of(cluster, cluster_members, cluster_corosync, cluster_qdevice, cluster_certificates),
    collection_of(guest),
    collection_of(ha, ha_rules),
    *map(collection_of, (node, replication, run, runbook, snapshot)),
    explain,
    completion,
    alert_rules,
    parse,
)
ns.add_task(emergency, default=True)
if _LOADED_BY_FABRIC:
    hook_stock_program("fabric.main", ns)
