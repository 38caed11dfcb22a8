#cloud-config
# Prepares a new server to join a mesh: installs the package and generates a key that never leaves the server.
# This file holds no secret, because any process on a server can read its user data. Set your package's URL below.
#
# The server prints its public key on the console. Admit it with that key, then copy its files:
#
#   stead admit d=192.0.2.4 --key PUBLICKEY --out ./d
#   scp -p d/* root@192.0.2.4:/etc/stead/
#   ssh root@192.0.2.4 'touch /etc/stead/first-start && systemctl start stead'
package_update: true
packages: [nftables, iproute2, ca-certificates, curl]
runcmd:
  - [curl, --fail, --location, --retry, "5", --output, /run/stead.deb, "https://example.org/stead_0.1.0-1_amd64.deb"]
  - [apt-get, install, --yes, /run/stead.deb]
  - [sh, -c, "umask 077 && mkdir -p /etc/stead && stead host-key /etc/stead/node.key > /dev/console"]
