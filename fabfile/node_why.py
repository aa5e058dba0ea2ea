"""Find out why a node rebooted or is down."""

from pvefleet.app.scope import Targets
from pvefleet.app.task import fleet


@fleet(
    targets=Targets.ONE,
    preconnect=True,
    records=True,
    local=True,
    pages=True,
    help={
        "last": "How many earlier boots to explain. Default: 5.",
        "boot": "Show the timeline of this boot; 1 is the boot that ended last.",
    },
)
def why(c, last="5", boot="1"):
    """Explain why a node rebooted or is down.

    Gives a verdict with evidence for each recent boot: clean shutdown, HA fence,
    kernel panic, storage failure, hardware fault, power loss, or unknown. One
    timeline joins the node's journal, pstore, the BMC's event log, the peers'
    journals and the black box. Also lists the guests that have not come back.
    Exit codes: 0 nothing unexpected in the last week; 4 unexpected reboot,
    missing guests or unread sources; 5 the node is unreachable; 11 no node
    reachable.

      pvefleet node.why pve02
      pvefleet node.why pve02 --html > outage.html
      pvefleet node.why pve02 --record outage
    """
    from pvefleet.diagnosis.reboot_cause.command import node_why

    return node_why(c.fleet, last=last, boot=boot)
