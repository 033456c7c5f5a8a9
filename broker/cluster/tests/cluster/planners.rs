//! Tests of the planners on clusters of all shapes: placement, balancing, healing, moves and safe mode.

mod balance;
mod cluster;
mod disks;
mod healing;
mod placement;
mod reassignment;
mod safe_mode;
