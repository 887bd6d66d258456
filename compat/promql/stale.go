package main

import (
	"math"

	"github.com/prometheus/prometheus/model/value"
)

// stale is Prometheus's staleness marker, which ends a series.
var stale = math.Float64frombits(value.StaleNaN)
