//! What a mesh costs as it grows: in the lab as far as one machine can run real agents ([`site`], [`crate::footprint`]), and in
//! virtual time up to the largest roster ([`quiet`]).

pub mod quiet;
pub mod site;
