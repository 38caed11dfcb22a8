//! The root file systems from which machines start. Each is made once from Debian's packages, and kept until its recipe changes.

use crate::host::{bash, output_of};
use anyhow::Context as _;
use clap::ValueEnum;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Debian {
    #[value(name = "12")]
    Bookworm,
    #[value(name = "13")]
    Trixie,
}

/// A Debian system with some packages.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Image {
    pub(crate) name: &'static str,
    /// What it has beyond [`SERVER`].
    packages: &'static str,
    /// Whether apt can install them. Otherwise they are installed.
    are_offered: bool,
    /// Packages of conda-forge, in /opt/conda.
    from_conda: &'static str,
}

impl Image {
    pub(crate) const fn with(name: &'static str, packages: &'static str) -> Self {
        Self { name, packages, are_offered: false, from_conda: "" }
    }

    pub(crate) const fn offering(name: &'static str, packages: &'static str) -> Self {
        Self { name, packages, are_offered: true, from_conda: "" }
    }

    /// For programs that Debian lacks. It needs `micromamba`.
    pub(crate) const fn and_from_conda(self, from_conda: &'static str) -> Self {
        Self { from_conda, ..self }
    }
}

/// A server as a provider hands it over. Its apt can install nftables and restic, which it does not have yet.
pub(crate) const SERVER: Image = Image::with("server", "");

const MAKE_SERVER: &str = include_str!("image_server.sh");
const ADD_PACKAGES: &str = include_str!("image_packages.sh");
const OFFER_PACKAGES: &str = include_str!("image_offers.sh");

/// The images of one release of Debian.
#[derive(Debug)]
pub(crate) struct Images {
    directory: PathBuf,
    debian: Debian,
}

impl Debian {
    pub(crate) const fn number(self) -> &'static str {
        match self {
            Self::Bookworm => "12",
            Self::Trixie => "13",
        }
    }

    const fn suite(self) -> &'static str {
        match self {
            Self::Bookworm => "bookworm",
            Self::Trixie => "trixie",
        }
    }
}

impl Images {
    pub(crate) fn at(parent: &Path, debian: Debian) -> Self {
        Self { directory: parent.join(debian.suite()), debian }
    }

    pub(crate) fn root(&self, image: &Image) -> PathBuf {
        self.directory.join(image.name)
    }

    /// Makes an image unless it is there. Needs the network.
    pub(crate) fn make(&self, image: &Image) -> anyhow::Result<()> {
        if *image != SERVER {
            self.make(&SERVER)?;
        }
        let addition = if image.are_offered { OFFER_PACKAGES } else { ADD_PACKAGES };
        let (root, recipe) =
            (self.root(image), [MAKE_SERVER, addition, image.packages, image.from_conda].concat());
        // Written last, so an interrupted image is made again.
        let made_from = root.with_extension("recipe");
        if fs::read_to_string(&made_from).is_ok_and(|old| old == recipe) {
            return Ok(());
        }
        let title = format!("the image `{}` of Debian {}", image.name, self.debian.number());
        println!("making {title}");
        let begun = Instant::now();
        fs::create_dir_all(&self.directory)?;
        fs::write(&made_from, "")?;
        output_of(bash(r#"rm -rf --one-file-system "$ROOT""#).env("ROOT", &root))?;
        let mut script = bash(if *image == SERVER { MAKE_SERVER } else { addition });
        script.env("SUITE", self.debian.suite()).env("PACKAGES", image.packages);
        script.env("ROOT", &root).env("SERVER", self.root(&SERVER));
        output_of(&mut script).with_context(|| format!("cannot make {title}"))?;
        if !image.from_conda.is_empty() {
            let mut conda = bash(
                r#"micromamba create --yes --always-copy --prefix "$ROOT/opt/conda" --channel conda-forge $PACKAGES"#,
            );
            output_of(conda.env("ROOT", &root).env("PACKAGES", image.from_conda))
                .with_context(|| format!("cannot make {title}"))?;
        }
        fs::write(&made_from, recipe)?;
        println!("made it in {} s", begun.elapsed().as_secs());
        Ok(())
    }
}
