//! The macro that declares a struct of metrics together with their names and help texts.

/// Declares a struct, its `Default`, and a method `render` that adds its metrics to a page.
///
/// Each entry of the first block is a metric without labels: its doc comment is the help text, and
/// `Histogram(first, count)` gives the buckets of `Histogram::exponential`. The fields in the
/// `custom` block are not rendered automatically, because they need labels or other processing.
macro_rules! declare_metrics {
    (
        $(#[$meta:meta])*
        pub struct $name:ident {
            $($(#[doc = $help:literal])+
            $metric:literal => $vis:vis $field:ident: $kind:ident $(($($buckets:literal),+))?,)+
        }
        custom {
            $($(#[$doc:meta])* $custom_vis:vis $custom:ident: $type:ty $(= $init:expr)?,)*
        }
    ) => {
        $(#[$meta])*
        #[derive(Debug)]
        pub struct $name {
            $($(#[doc = $help])+ $vis $field: $kind,)+
            $($(#[$doc])* $custom_vis $custom: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self {
                    $($field: declare_metrics!(@or_default $($kind::exponential($($buckets),+))?),)+
                    $($custom: declare_metrics!(@or_default $($init)?),)*
                }
            }
        }

        impl $name {
            fn render(&self, page: &mut Page) {
                $(self.$field.render(page, $metric, concat!($($help),+).trim_start());)+
            }
        }
    };
    (@or_default) => { Default::default() };
    (@or_default $init:expr) => { $init };
}

pub(super) use declare_metrics;
