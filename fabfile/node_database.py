"""The ``node`` tasks that check and repair the pmxcfs database."""

from pvefleet.app.scope import Targets
from pvefleet.app.task import fleet


@fleet(name="check-db", positional=("node",), reads=True, local=True)
def check_db(c):
    """Check the pmxcfs database for damage.

    Checks a copy of config.db and its write-ahead log for SQLite damage and for
    each inconsistency that stops pmxcfs. Works whether or not pmxcfs is running,
    and makes no changes. For a damaged database, it also verifies the backups on
    the node. Checks all nodes unless you name some.
    Exit codes: 0 intact, 4 damaged or unread, 5 pmxcfs cannot load it,
    11 unreachable, 13 unparsable.

      pvefleet node.check-db pve02
    """
    from pvefleet.facts.database_check import DATABASE_CHECK
    from pvefleet.recovery.database.report import database_report

    return database_report(c.fleet.facts(DATABASE_CHECK), [target.name for target in c.fleet.targets])


@fleet(
    name="repair-db",
    targets=Targets.ONE,
    changes=True,
    iterable=("off",),
    help={
        "backup": "Use this backup: newest, a name from node.check-db, or a file from cluster.backup --with-secrets.",
        "salvage": "Repair a copy even if files are lost and a backup exists.",
        "off": "NODE=HOW: how you know that NODE is powered off. Repeatable; not needed if its BMC confirms it.",
        "passphrase-file": "Read the passphrase of the backup from the first line of this file.",
    },
)
def repair_db(c, off, backup="", salvage=False, passphrase_file=""):
    """Replace a damaged pmxcfs database.

    A cluster member gets a new database from the other nodes. A standalone node,
    or one whose peers are all confirmed down, gets a repaired copy, or the newest
    backup if files are unreadable. The old database is kept, and is put back if
    pmxcfs does not start. Guests keep running.
    Exit codes: 0 done, 3 refused, 20 stopped midway, 21 manual intervention.

      pvefleet node.repair-db pve02 --plan
      pvefleet node.repair-db pve01 --off pve02=burnt --backup pve01.tar.gz.enc
    """
    from pvefleet.recovery.database.command import build_repair

    return build_repair(c.fleet, backup=backup, salvage=salvage, off=tuple(off), passphrase_file=passphrase_file)
