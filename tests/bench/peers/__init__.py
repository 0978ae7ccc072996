"""The comparison with Docker Swarm and Nomad: ``make bench-peers``.

The same code measures all three systems. A container counts once it has answered an HTTP request from its host. To be
found without polling, it connects to the benchmark when it starts, and stays connected. `ONLY` selects these parts:

- `install`: from booted hosts that have the programs until the first container answers, including certificates,
  joining and the image pull. No system runs under systemd, where each of our hosts would start Python once more.
- `one`, `fifty`: from the API request until all containers answer. Each worker has the image, and has just started
  another container, which keeps running so that its network is set up.
- `update`: until all new containers answer and all old ones have exited. By default, orchestr8 starts a container
  before it stops one, Swarm stops one first, and Nomad also watches each new container for 10 s.
- `leader`: from the power cut until another master acknowledges a write. A new write starts every 50 ms, so a hanging
  request does not count.
- `worker`: from the power cut until the replacements of its containers answer on the other worker.
- `idle`: the average host, at least 85 s after starting four containers in a new cluster. For this wait only, the three
  clusters run side by side. Every process except the application's counts, but the kernel's own memory does not. Each
  physical page counts once per host: PSS would divide a program's text among the hosts, and a sum of RSS would count it
  again for each process. CPU is that of the host's cgroup in the last 15 s, which can miss work with a longer period.
- `overload`: six busy loops run on each host for 30 s while ten containers start. The rows count down reports in the
  system's own history, and new Raft terms; the two power cuts check that these notice a real failure. A worker whose
  host still responds has 40 s in orchestr8, about 15 s in Swarm and 20-30 s in Nomad, so use `--overload-seconds` to
  test longer stalls.

A start, update or failover gets three rounds, or fewer once they have taken 10 s with their cleanup. The other parts
have one. `ROUNDS=5` sets a fixed number instead, and `SYSTEMS=orchestr8,swarm` selects systems.

Settings are the defaults, with these exceptions:

- Containers reserve 10 millicores (20 MHz in Nomad) and 32 MiB, which is also their limit, so that 50 fit.
- Swarm's services run only on workers, because the other systems' masters run no containers.
- They use an overlay network with DNS round robin, because virtual IPs and the routing mesh need IPVS, which the kernel
  may lack. For the same reason, no row counts failed requests during an update.
- Nomad's jobs have a dynamic port, because it has no network between hosts. They are spread, because it would fill one
  worker first.
- Nomad's servers retry joining every second instead of every 30 s, or the installation would measure that pause.
- Nomad's cloud fingerprinting, update checks, Consul and Vault are disabled, because they contact other services.
"""
