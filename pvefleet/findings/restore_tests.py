"""Findings about restore tests (``guest.restore --test``) and their test guests."""

from pvefleet.findings.kind import Kind

LAST_RESTORE_TEST_FAILED = Kind(
    "GRT-W-0001",
    "last restore test failed",
    "The guest's backup could not be restored, the test guest did not run, or its guest agent did not answer. A real "
    "restore may fail in the same way.",
    "Correct the cause or make a new backup, and repeat the test: `pvefleet guest.restore {subject} --test`",
)

TEST_GUEST_NOT_REMOVED = Kind(
    "GRT-W-0002",
    "test guest has not been cleaned up",
    "The cleanup timer could not remove the guest of a restore test or record the result, or the timer was stopped. "
    "The test guest uses storage and may use memory.",
    "Correct the cause. The timer tries again every minute; if it is not running, start it on {subject}: "
    "`systemctl start pvefleet-restore-test.timer`",
)
