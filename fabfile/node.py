"""Single nodes: log in, empty, reboot, prove that one is down, cut its power."""

from pvefleet.app.scope import Targets
from pvefleet.app.task import fleet


@fleet(
    targets=Targets.NAMED,
    help={
        "key": "Public key file; default: the .pub beside the identity that hosts.toml names.",
        "plan": "Only show what would be done.",
        "yes": "Do not ask.",
    },
)
def prepare(c, key="", plan=False, yes=False):
    """Make logins work also while pmxcfs hangs.

    The key in a local file that sshd reads first. root's authorized_keys is a
    link into /etc/pve: with pmxcfs hung, sshd blocks on it. This installs the key
    in /etc/ssh/pvefleet and lists that file first in a drop-in. sshd -t first, a
    revert armed, proven by a second login.
    Exit codes: 0 prepared, 3 refused or declined, 20 put back after a failed
    proof, 21 needs hands.

      fab node.prepare pve01 pve02 --plan
    """
    from pvefleet.status.prepare_command import prepare as prepare_nodes

    return prepare_nodes(c.fleet, key_file=key, plan=plan, yes=yes)


_ASKING = {"plan": "Only show what would be done.", "yes": "Do not ask."}


@fleet(names=("node",), wakes=True, help={**_ASKING, "file": "A pvefleet.pyz; default: the pvefleet that runs."})
def install(c, file="", plan=False, yes=False):
    """Put pvefleet and its black box on nodes.

    On all, unless some are named. Each gets /usr/local/sbin/pvefleet, which works
    on the whole cluster from its console, also while pmxcfs hangs; and a timer
    that keeps what the cluster was like last (docs/install.md).
    Exit codes: 0 done, 3 refused or declined, 20 some lack it: run it again.

      fab node.install --plan
      fab node.install pve01 pve02
    """
    from pvefleet.agent.command import install as on_nodes

    return on_nodes(c.fleet, file=file, plan=plan, yes=yes)


@fleet(names=("node",), wakes=True, help=dict(_ASKING))
def uninstall(c, plan=False, yes=False):
    """Take away all that node.install has put there.

    The black box as well. Journals of runs, backups and the key of node.prepare
    stay.
    Exit codes: 0 done, 3 refused or declined, 20 some still have it.

      fab node.uninstall pve01
    """
    from pvefleet.agent.command import uninstall as from_nodes

    return from_nodes(c.fleet, plan=plan, yes=yes)


@fleet(wakes=True)
def record(c):
    """Write the nodes' black boxes now.

    What the timer of node.install does every five minutes.
    Exit codes: 0 done, 3 no node has the agent, 11 none read, 20 some failed.
    """
    from pvefleet.agent.record_command import record as write

    return write(c.fleet)


@fleet(
    targets=Targets.ONE,
    help={
        "confirm": "State that it is off, in these words: NODE is off.",
        "reason": "How that is known; goes with --confirm.",
    },
)
def evidence(c, confirm="", reason=""):
    """Show how far a node is proven to be down.

    What was looked at, from where, and what is missing. E1 silent from two
    vantage points; E2 and its watchdog was armed and had 180 s; E3 and you state
    that it is off; E4 and its BMC read off twice. Any sign of life is E0. Changes
    nothing. docs/evidence.md explains the ladder.
    Exit codes: 0 proven at the level the policy asks for, 4 silent but not
    proven, 5 alive, 11 no other node was read.

      fab node.evidence pve02
    """
    from pvefleet.evidence.command import node_evidence

    return node_evidence(c.fleet, confirm=confirm, reason=reason)


@fleet(
    names=("node", "action"),
    targets=Targets.ONE,
    iterable=("accept",),
    help={
        "action": "status, on, off (cut at once, without a shutdown), or cycle.",
        "accept": "Take a risk by name, for on and cycle: CODE[:SUBJECT]=REASON.",
        "confirm": "The text that is otherwise typed; --plan shows it.",
        "plan": "Only show what would be done.",
    },
)
def power(c, action, accept, confirm="", plan=False):
    """Read or switch a node's power by its BMC.

    Proven by reading it twice. hosts.toml says where the BMC is and where its
    password comes from; it speaks Redfish or is asked by ipmitool. Off asks for
    the node's name, and for more where the node is alive and has quorum. On is
    refused for a removed node, and after forced quorum until you state that its
    cluster network is unplugged; cycle passes the gates of both.
    Exit codes: 0 known, or done and proven; 3 refused or declined; 11 the BMC
    does not answer; 13 it was not understood; 21 not obeyed; 22 not proven.

      fab node.power pve02 status
      fab node.power pve02 off --plan
      fab node.power pve02 on
    """
    from pvefleet.app.power_on import power as of_node

    return of_node(c.fleet, action, confirm=confirm, plan=plan, accept=accept)


@fleet(targets=Targets.ONE, connects=False, as_login=True, local=True)
def ssh(c, node):
    """Open a shell on a node.

    The system's ssh does it, with the login, key, gateway and pinned host key of
    hosts.toml, at the address that answers now. What stands after -- is run there
    in place of a shell.
    Exit codes: ssh's own, and 11 where no way leads there.

      fab node.ssh pve02
      fab node.ssh pve02 -- uptime -p
    """
    from pvefleet.app.shell import open_shell

    return open_shell(c.fleet, node)


@fleet(
    targets=Targets.ONE,
    changes=True,
    help={
        "stop-rest": "Shut down what cannot leave; node.undrain starts it again.",
        "eject": "Take ISO images that are on the node alone out of drives.",
    },
)
def drain(c, stop_rest=False, eject=False):
    """Move every guest off a node that runs.

    Machines live, containers by a short stop. HA's go by the node's maintenance,
    which is set and stays until node.undrain; the others to where most room is.
    The plan says for each what becomes of it. Refused, with nothing moved, while
    one that runs can neither leave nor be shut down (docs/maintenance.md).
    Exit codes: 0 done, 3 refused, 20 some have not left, 21 needs hands.

      fab node.drain pve02 --plan
      fab node.drain pve02 --stop-rest
    """
    from pvefleet.drain.drain_node import Drain

    (target,) = c.fleet.targets
    return Drain(target.name, stop_rest=stop_rest, eject=eject)


@fleet(targets=Targets.ONE, changes=True)
def undrain(c):
    """Give a drained node its guests back.

    Ends its maintenance: HA brings back its own. Guests that node.drain has moved
    or shut down come back as well, unless somebody has moved them since.
    Exit codes: 0 done, 3 refused, 20 some have not come back.

      fab node.undrain pve02
    """
    from pvefleet.drain.command import undrain as meant

    return meant(c.fleet)


_EMPTYING = {
    "stop-rest": "Shut down what cannot leave, and start it again.",
    "eject": "Take ISO images that are on the node alone out of drives.",
}


@fleet(
    targets=Targets.NAMED,
    changes=True,
    help={**_EMPTYING, "update": "Upgrade all packages of each node before its reboot."},
)
def reboot(c, stop_rest=False, eject=False, update=False):
    """Reboot nodes, one after another.

    Without their guests: each is emptied as by node.drain, rebooted, and has them
    back before the next one's turn; the HA manager's is the last. Only while the
    others keep quorum without it. Stops at the first that does not come back.
    --update is refused where Proxmox VE would go or change its major release.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab node.reboot pve02 --plan
      fab node.reboot pve01 pve02 pve03 --update
    """
    from pvefleet.drain.command import reboot as meant

    return meant(c.fleet, stop_rest=stop_rest, eject=eject, update=update)


@fleet(targets=Targets.ONE, changes=True, help=_EMPTYING)
def shutdown(c, stop_rest=False, eject=False):
    """Empty a node and switch it off.

    It stays in maintenance; once it is on again, node.undrain brings back all
    that was there. To cut the power of one that hangs: node.power.
    Exit codes: 0 done, 3 refused, 20 stopped (run.resume), 21 needs hands.

      fab node.shutdown pve02
    """
    from pvefleet.drain.command import shutdown as meant

    return meant(c.fleet, stop_rest=stop_rest, eject=eject)
