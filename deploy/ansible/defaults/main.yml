---
# The path of the Debian package on the control machine. Build it with `deploy/package/build`.
stead_package: stead_0.1.0-1_amd64.deb
# This node's directory from `stead init` or `stead admit`, on the control machine.
stead_files: "mesh/{{ inventory_hostname }}"
