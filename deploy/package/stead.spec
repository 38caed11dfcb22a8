# The RPM package, with the files of the Debian package. `build` defines the version, and where the parts and the repository are.
%global __os_install_post %{nil}
%global _build_id_links none
%global _rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm

Name: stead
Version: %{version}
Release: 1
Summary: Automatic failover for a small web site
License: Apache-2.0 OR MIT
Recommends: nftables, iproute

%description
One small agent runs on each of a few servers, and keeps a web site served when one of them fails.
It starts once /etc/stead/agent.toml is there.

%install
cd %{parts}
install -D -t %{buildroot}/usr/bin stead
install -D -m 644 -t %{buildroot}/usr/lib/systemd/system stead.service
install -D -m 644 -t %{buildroot}/usr/share/man/man1 man/*
install -D -m 644 stead.bash %{buildroot}/usr/share/bash-completion/completions/stead
install -D -m 644 -t %{buildroot}/usr/share/doc/stead libraries.gz %{repository}/deploy/package/copyright %{repository}/README.md %{repository}/CHANGELOG.md
install -D -m 644 -t %{buildroot}/usr/share/doc/stead/docs %{repository}/docs/*
install -D -m 644 -t %{buildroot}/usr/share/doc/stead/examples %{repository}/deploy/examples/*
install -D %{repository}/deploy/package/scripts/postrm %{buildroot}/usr/libexec/stead-clean-up

%files
/usr/bin/stead
/usr/lib/systemd/system/stead.service
/usr/libexec/stead-clean-up
/usr/share/bash-completion/completions/stead
/usr/share/doc/stead
/usr/share/man/man1/*

%post
[ "$1" != 1 ] || systemctl enable stead
if [ -d /run/systemd/system ]; then systemctl daemon-reload; systemctl try-restart stead; fi

%preun
# rpm may run this in a network namespace of its own.
if [ "$1" = 0 ]; then systemctl disable --now stead || true; nsenter --target 1 --net /usr/libexec/stead-clean-up remove || true; fi
