"""High availability: HA resources, rules and failure simulation."""

from pvefleet.cli.option_help import HA_RULE_HELP
from pvefleet.cli.scope import Targets
from pvefleet.cli.task import fleet


@fleet(
    positional=("guests",),
    reads=True,
    local=True,
    help={
        "guests": "Select guests: 100,200-220,web*,@node-X,@tag-X,@pool-X,@running,@stopped; a leading - excludes.",
    },
)
def status(c, guests="@all"):
    """Show the HA manager, resources and rules.

    Lists the CRM master, each HA resource with its state and node, and each
    node's LRM and watchdog. Rule compliance (satisfied, best effort, violated) is
    computed from where the guests run; Proxmox VE does not report it. Needs
    neither the API nor quorum. Timestamps are compared with the clock of the node
    that wrote them. Run on a node, the command shows only that node's view.
    Exit codes: 0 healthy, 2 invalid selector or no match, 4 warnings, 5 critical,
    11 no node reachable, 13 unparsable output.

      pvefleet ha.status
      pvefleet ha.status 100,web*
      pvefleet -H @prod ha.status --json
    """
    from pvefleet.features.ha.status_command import ha_status

    return ha_status(c.fleet, guests)


_GUESTS = "Guests to select: 100,200-220,web*,@node-X,@tag-X,@pool-X. A leading - excludes."
_STATE = "Requested state: started, stopped, disabled or ignored."
_OPTIONS = {
    "failback": "Move the guest back when a node with higher priority is available: yes or no.",
    "max_restart": "Maximum number of restarts on the same node after a failed start.",
    "max_relocate": "Maximum number of relocations to another node after a failed start.",
    "comment": "Description of the HA resource; '' removes it.",
}


@fleet(
    procedure="ha.manage_resources:AddGuests",
    needs="quorum",
    positional=("guests",),
    help={"guests": _GUESTS, "state": f"{_STATE} Default: the guest's current state.", **_OPTIONS},
)
def add(c, guests, state="", failback=None, max_restart=None, max_relocate=None, comment=None):  # noqa: ARG001
    """Add guests as HA resources.

    HA restarts these guests, and recovers them on another node if their node
    fails. No guest is started or stopped unless you pass --state. The plan warns
    about guests that cannot start on another node. Waits for the CRM to confirm.
    Exit codes: 0 done, 2 no such guest, 3 refused, 20 stopped midway.

      pvefleet ha.add 100,105 --plan
      pvefleet ha.add @tag-prod --max-restart 2
    """
    from pvefleet.features.ha import resources_command

    options = {"failback": failback, "max_restart": max_restart, "max_relocate": max_relocate, "comment": comment}
    return resources_command.add_resources(guests, state=state, **options)


@fleet(
    procedure="ha.manage_resources:SetGuests",
    needs="quorum",
    name="set",
    positional=("guests",),
    help={"guests": _GUESTS, "state": _STATE, **_OPTIONS},
)
def set_(c, guests, state="", failback=None, max_restart=None, max_relocate=None, comment=None):  # noqa: ARG001
    """Change the state or options of HA resources.

    The requested states stopped and disabled shut the guest down. A disabled
    resource is not moved when its node fails. To keep a guest running without HA
    management, use ha.disable.
    Exit codes: 0 done, 2 not an HA resource, 3 refused, 20 stopped midway.

      pvefleet ha.set 100 --failback no
      pvefleet ha.set 100 --state stopped
    """
    from pvefleet.features.ha import resources_command

    options = {"failback": failback, "max_restart": max_restart, "max_relocate": max_relocate, "comment": comment}
    return resources_command.set_resources(guests, state=state, **options)


@fleet(procedure="ha.manage_resources:DisableGuests", needs="quorum", positional=("guests",), help={"guests": _GUESTS})
def disable(c, guests):  # noqa: ARG001
    """Set HA resources to ignored; guests stay up.

    The guests keep running, and keep their HA options and rules. HA does not
    restart or recover them until you run ha.enable.
    Exit codes: 0 done, 2 not an HA resource, 3 refused, 20 stopped midway.

      pvefleet ha.disable 100
    """
    from pvefleet.features.ha.manage_resources import DisableGuests

    return DisableGuests(guests)


@fleet(procedure="ha.manage_resources:EnableGuests", positional=("guests",), help={"guests": _GUESTS})
def enable(c, guests):  # noqa: ARG001
    """Resume HA management of ignored resources.

    A running guest gets the requested state started, a stopped guest stopped.
    Exit codes: 0 done, 2 not an HA resource, 3 refused, 20 stopped midway.

      pvefleet ha.enable 100
    """
    from pvefleet.features.ha.manage_resources import EnableGuests

    return EnableGuests(guests)


@fleet(procedure="ha.manage_resources:RemoveGuests", needs="quorum", positional=("guests",), help={"guests": _GUESTS})
def remove(c, guests):  # noqa: ARG001
    """Remove guests from HA without stopping them.

    The resources are first removed from their HA rules. A rule that is left with
    too few resources is deleted.
    Exit codes: 0 done, 2 no such guest, 3 refused, 20 stopped midway.

      pvefleet ha.remove 100
    """
    from pvefleet.features.ha.manage_resources import RemoveGuests

    return RemoveGuests(guests)


@fleet(
    procedure="ha.disarm:DisarmHa",
    help={"ignore": "Allow HA guests to be started, stopped and migrated manually while disarmed."},
)
def disarm(_c, ignore=False):
    """Disarm HA for cluster-wide maintenance.

    Guests keep running. Until ha.arm, no node is fenced, no guest is recovered,
    and every report shows a warning. Waits until every node has released its
    watchdog. Before Proxmox VE 9.2, this stops all LRMs and then all CRMs.
    Exit codes: 0 done, 3 refused, 21 HA is not disarmed.

      pvefleet ha.disarm
    """
    from pvefleet.features.ha.disarm import DisarmHa

    return DisarmHa("ignore" if ignore else "freeze")


@fleet(
    procedure="ha.disarm:ArmHa",
    needs="quorum",
    iterable=("off",),
    help={"off": "NODE=REASON: state how you know that NODE is powered off, unless its BMC confirms it. Repeatable."},
)
def arm(c, off):
    """Arm HA again after ha.disarm.

    Requires a single quorate partition, with every node online or confirmed down.
    Otherwise HA could start the guests of an isolated node a second time.
    Exit codes: 0 done, 3 refused, 21 HA is not armed.

      pvefleet ha.arm
      pvefleet ha.arm --off pve03='power cables unplugged'
    """
    from pvefleet.cli.evidence.command import parse_off_statements
    from pvefleet.features.ha.disarm import ArmHa

    return ArmHa(parse_off_statements(c.fleet, off))


@fleet(
    positional=("node", "switch"),
    targets=Targets.ONE,
    changes=True,
    needs_cluster=True,
    help={"switch": "on: move all guests off the node. off: move them back."},
)
def maintenance(c, switch):
    """Enable or disable node maintenance mode.

    The same as node.drain (on) and node.undrain (off).
    Exit codes: 0 done, 3 refused, 20 some guests were not moved.

      pvefleet ha.maintenance pve02 on
    """
    from pvefleet.features.maintenance.command import maintenance as build_procedure

    return build_procedure(c.fleet, switch)


_GUEST = "VMID or name of the guest."
_MOVE = {"guest": _GUEST, "to": "Target node."}


@fleet(procedure="migration.ha_migrate:MigrateGuest", positional=("guest", "to"), help=_MOVE)
def migrate(c, guest, to):
    """Migrate an HA resource to another node.

    A running VM is live-migrated; a container is restarted on the target. The
    plan shows which resources move with it, which resources block it, and whether
    HA would move it back. A lost CRM command is sent again.
    Exit codes: 0 done, 2 not an HA resource, 3 refused, 21 guest not moved.

      pvefleet ha.migrate 100 pve03
    """
    from pvefleet.features.failover.command import listed_node
    from pvefleet.features.migration.ha_migrate import MigrateGuest

    return MigrateGuest(guest, listed_node(c.fleet, "", to))


@fleet(procedure="migration.ha_migrate:RelocateGuest", positional=("guest", "to"), help=_MOVE)
def relocate(c, guest, to):
    """Stop an HA resource and start it elsewhere.

    HA shuts the guest down and starts it on the target node. A VM is stopped by
    force after 60 s; a container is not. Use this for VMs that cannot be
    live-migrated. Otherwise it works like ha.migrate.
    Exit codes: 0 done, 2 not an HA resource, 3 refused, 21 guest not moved.

      pvefleet ha.relocate 100 pve03
    """
    from pvefleet.features.failover.command import listed_node
    from pvefleet.features.migration.ha_migrate import RelocateGuest

    return RelocateGuest(guest, listed_node(c.fleet, "", to))


_YES = "Do not ask for confirmation."


@fleet(
    other_procedures={"ha.recover": "ha.recover:RecoverGuest"},
    positional=("guest",),
    follows=True,
    iterable=("accept",),
    help={
        "guest": _GUEST,
        "way": "Recovery option to apply: keep, restart, stop, widen or remove.",
        "plan": "Show the recovery options; with --way, show the plan for that option.",
        "yes": _YES,
        "accept": "Accept the risk of a finding: CODE[:SUBJECT]=REASON. Repeatable.",
    },
)
def recover(c, guest, accept, way="", plan=False, yes=False):
    """Fix an HA resource in error or recovery state.

    Shows why the resource is in error state, or which rule blocks its recovery,
    and lists the recovery options with their impact. On a terminal, asks you to
    choose an option. Waits for the CRM to confirm the result.
    Exit codes: 0 done, 2 no such guest or option, 3 refused, 20 stopped midway,
    21 the guest is not running.

      pvefleet ha.recover 100
      pvefleet ha.recover 100 --way keep --plan
    """
    from pvefleet.cli.change import ChangeOptions
    from pvefleet.features.ha.recover_command import recover_resource

    options = ChangeOptions(plan=plan, yes=yes, accept=tuple(accept), as_json=c.as_json)
    return recover_resource(c.fleet, guest, way=way, options=options)


@fleet(
    reads=True,
    needs_cluster=True,
    local=True,
    help={
        "lost": "Simulate the failure of these nodes: pve02,pve03.",
        "drain": "Simulate maintenance mode on these nodes.",
        "add_rule": "Simulate a new rule with this name. Takes the options of ha.add-rule.",
        **{name: HA_RULE_HELP[name] for name in ("guests", "prefer", "avoid", "together", "apart", "strict")},
    },
)
def what_if(
    c, lost="", drain="", add_rule="", guests="", prefer="", avoid="", together=False, apart=False, strict=False
):
    """Simulate a node failure, drain or new HA rule.

    Scenarios can be combined. Shows the target node of each HA resource, what
    would block it, and what happens to non-HA guests. Makes no changes. The
    result is an estimate based on the CRM's node selection algorithm.
    Exit codes: 0 every resource has a node, 2 no such node or guest, 4 some
    resources have no node, 5 quorum would be lost, 11 no node reachable.

      pvefleet ha.what-if --lost pve02
      pvefleet ha.what-if --add-rule db --guests 104,105 --apart --lost pve02
    """
    from pvefleet.features.failover.what_if_command import run_what_if
    from pvefleet.features.ha import rules_command

    rule = {"guests": guests, "prefer": prefer, "avoid": avoid, "together": together, "apart": apart, "strict": strict}
    return run_what_if(c.fleet, lost=lost, drain=drain, rule=add_rule, request=rules_command.parse_rule_options(**rule))


@fleet(
    follows=True,
    help={
        "answers": "Read the answers from this TOML file (keys: guests, prefer, apart and others) instead of asking.",
        "language": "en or fr. Default: the language of your locale.",
        "plan": "Ask the questions, run the checks and show the plan; make no changes.",
        "yes": _YES,
    },
)
def wizard(c, answers="", language="", plan=False, yes=False):
    """Set up HA for guests interactively.

    Asks which guests to add and which affinity rules to create. Checks the HA
    requirements, simulates each node's failure, shows the commands and runs them.
    Exit codes: 0 done, 3 refused (no changes were made), 20 stopped midway.

      pvefleet ha.wizard --plan
    """
    from pvefleet.cli.change import ChangeOptions
    from pvefleet.features.wizards.ha_command import wizard as run_wizard

    return run_wizard(c.fleet, answers=answers, language=language, options=ChangeOptions(plan, yes, as_json=c.as_json))
