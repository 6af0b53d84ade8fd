//! The cgroups of QoS classes and pods: v1 and v2, cgroupfs and systemd.
