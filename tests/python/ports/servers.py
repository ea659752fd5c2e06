"""The servers that links and the gateway's TCP ports lead to."""

from pathlib import Path

from .lan import AGENTS, PYTHON, Lan

PASSWORD = "secret"

# Like PostgreSQL's image, it trusts loopback addresses and asks others for the password.
POSTGRES = f"""
export PATH="$0:$PATH" PGDATA="$QUORATE_STATE_DIR/data" LC_ALL=C
if [ ! -e "$PGDATA" ]; then
    echo {PASSWORD} | initdb --no-sync --username=shop --pwfile=/dev/fd/3 --auth=trust --wal-segsize=1 3<&0 2>&1
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
fi
# Another process may have that id on this machine.
rm -f "$PGDATA/postmaster.pid"
exec postgres -h '*' -k ''
"""


def deploy_postgres(lan: Lan, name: str, *flags: str, wait: bool = True) -> None:
    programs = max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent
    own = ["--state-dir", "--sync", "--set=ports=[5432]", "--set=health={kind: tcp, port: 5432, interval_seconds: 1}"]
    lan.deploy(name, *own, *flags, "--", "sh", "-ec", POSTGRES, programs, wait=wait)


def deploy_echo(lan: Lan, name: str, port: int, *flags: str) -> None:
    own = [f"--set=ports=[{port}]", f"--set=health={{kind: tcp, port: {port}}}"]
    lan.deploy(name, *own, *flags, "--", PYTHON, AGENTS / "echo.py", name, port)
