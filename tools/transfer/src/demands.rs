//! Topics that a command has made, and that refuse records until their subjects have a version.

use highwater_client::Admin;
use highwater_diagnosis::Demand;

use crate::output::note;

/// The command has done all that it was asked to, so neither this nor a failure to ask changes its exit status.
pub(crate) async fn warn_of_unmet(admin: &Admin, topics: &[String]) {
    match Demand::unmet(admin, topics).await {
        Ok(unmet) => {
            for demand in unmet {
                note(format_args!("warning: topic {demand}"));
            }
        }
        Err(error) => note(format_args!(
            "warning: topics that demand their schema were not checked for their subjects: {error}"
        )),
    }
}
