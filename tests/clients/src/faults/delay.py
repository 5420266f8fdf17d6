"""`DEVICE MILLISECONDS`: creates a TUN device that returns each packet after a delay. It ends with its standard input.

Many kernels of virtual machines lack netem, which does the same."""

import fcntl
import os
import select
import struct
import sys
import time
from collections import deque

TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000
MAX_PACKET_BYTES = 65536
# Further packets are dropped.
MAX_QUEUED_PACKETS = 20_000


def main() -> None:
    name, delay_s = sys.argv[1], int(sys.argv[2]) / 1000
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
    print("held", flush=True)
    queue: deque[tuple[float, bytes]] = deque()
    while True:
        timeout_s = max(0.0, queue[0][0] - time.monotonic()) if queue else None
        readable, _, _ = select.select([device, sys.stdin.fileno()], [], [], timeout_s)
        if sys.stdin.fileno() in readable:
            return
        if device in readable:
            packet = os.read(device, MAX_PACKET_BYTES)
            if len(queue) < MAX_QUEUED_PACKETS:
                queue.append((time.monotonic() + delay_s, packet))
        while queue and queue[0][0] <= time.monotonic():
            os.write(device, queue.popleft()[1])


if __name__ == "__main__":
    main()
