"""The ``cluster`` tasks that manage the QDevice."""

from pvefleet.cli.task import fleet


@fleet(name="qdevice-status", reads=True, local=True)
def qdevice_status(c):
    """Show the QDevice, its server and its vote.

    Shows whether the QDevice is connected on every node, whether it provides its
    vote, and which clusters its QNetd server serves.
    Exit codes: 0 healthy, 4 warnings, 5 critical, 11 unreachable, 13 unparsable.

      pvefleet cluster.qdevice-status
    """
    from pvefleet.features.membership.qdevice_command import status

    return status(c.fleet)


@fleet(
    procedure="membership.qdevice:SetUpQdevice",
    needs="all nodes",
    name="qdevice-setup",
    needs_cluster=True,
    positional=("host",),
    help={
        "host": "The IP address of a Debian or Ubuntu host outside the cluster.",
        "install": "Install corosync-qdevice on the nodes and corosync-qnetd on the host, if they are missing.",
    },
)
def qdevice_setup(_c, host, install=False):
    """Add a QDevice vote to an even-sized cluster.

    The QNetd server runs on a host that is neither a node nor a guest of the
    cluster. Checks first that all nodes are online, the packages are installed,
    TCP port 5403 is reachable, and root can log in to the host from a node.
    Removes leftovers of an interrupted setup. Succeeds when the QDevice is
    connected on every node and provides its vote.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.qdevice-setup 192.0.2.9 --install --plan
    """
    from pvefleet.features.membership.qdevice_command import setup

    return setup(host, install=install)


@fleet(
    procedure="membership.qdevice:RemoveQdevice",
    needs="all nodes",
    name="qdevice-remove",
    help={"purge-host": "Also remove corosync-qnetd from the server. Refused while another cluster uses it."},
)
def qdevice_remove(c, purge_host=False):
    """Remove the QDevice from the cluster.

    All nodes must be online.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet cluster.qdevice-remove
    """
    from pvefleet.features.membership.qdevice_command import remove

    return remove(c.fleet, purge_host=purge_host)
