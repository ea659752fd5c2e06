"""Writers that keep going while managers are replaced, and the check that none of their acknowledged writes is lost."""

import itertools
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from cluster import MANAGERS, ApiError, Cluster
from harness import require, until

# Seconds between two requests of a writer. The pause leaves processor time to the cluster.
PAUSE = 0.005


class Load:
    """Creates configs with new names, and records the version with which each was acknowledged."""

    def __init__(self, cluster: Cluster) -> None:
        self.acknowledged: dict[str, int] = {}
        self._cluster = cluster
        self._repeated: list[str] = []
        self._stopping = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor(len(MANAGERS)) as pool:
            writers = [pool.submit(self._write, manager) for manager in MANAGERS]
            try:
                yield
            finally:
                self._stopping.set()
            for writer in writers:
                writer.result()

    def _write(self, first: int) -> None:
        """Sends each write to the next manager. A write that is not acknowledged is retried with the same idempotency key."""
        number = 0
        for manager in itertools.islice(itertools.cycle(MANAGERS), first, None):
            if self._stopping.wait(PAUSE):
                return
            name = f"load-{first}-{number}"
            headers = {"If-None-Match": "*", "Idempotency-Key": name}
            try:
                answer = self._cluster.request(manager, "PUT", f"configs/{name}", name.encode(), headers)
                self.acknowledged[name] = answer["version"]
            except ApiError as error:
                if error.status != 412:
                    continue
                self._repeated.append(name)
            number += 1

    def wait_for_more(self, count: int) -> None:
        goal = len(self.acknowledged) + count
        # Each wait is for one more write, so a slow cluster passes and only a stuck one fails.
        while (reached := len(self.acknowledged)) < goal:
            self._wait_beyond(reached)

    def _wait_beyond(self, reached: int) -> None:
        until("another write is acknowledged", lambda: len(self.acknowledged) > reached)

    def verify(self) -> None:
        """Every manager has each acknowledged write, with its version and size."""
        require(not self._repeated, f"a retry with the same idempotency key was applied again: {self._repeated[:10]}")
        acknowledged = self.acknowledged.copy()
        for manager in MANAGERS:
            found = {one["name"]: (one["version"], one["size"]) for one in self._cluster.items("configs", manager)}
            lost = [name for name, version in acknowledged.items() if found.get(name) != (version, len(name))]
            require(not lost, f"manager {manager} lost or changed {len(lost)} acknowledged writes, such as {lost[:10]}")
