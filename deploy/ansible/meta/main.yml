---
galaxy_info:
  role_name: stead
  author: The stead contributors
  description: Installs the stead agent, which provides automatic failover for a small web site
  license: Apache-2.0 OR MIT
  min_ansible_version: "2.14"
  platforms:
    - name: Debian
      versions: [all]
    - name: Ubuntu
      versions: [all]
dependencies: []
