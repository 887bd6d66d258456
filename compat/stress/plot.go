package stress

import (
	"fmt"
	"math"
	"strings"
	"time"
)

// The drawing area of a plot, in pixels.
const (
	plotLeft, plotWidth = 50, 600
	plotTop, plotHeight = 30, 140
)

var memberColors = [defaultSize]string{"#0072b2", "#e69f00", "#009e73"}

// plot draws the series of all members as an SVG image. The first member is the one never restarted.
func plot(g gauge, members []series, duration time.Duration) string {
	top := 1.0
	for _, s := range members {
		for _, sample := range s {
			top = max(top, math.Ceil(sample.value))
		}
	}
	var svg strings.Builder
	label := func(x, y int, anchor, color, text string) {
		fmt.Fprintf(&svg, "<text x='%d' y='%d' text-anchor='%s' fill='%s'>%s</text>\n",
			x, y, anchor, color, text)
	}
	const right, bottom = plotLeft + plotWidth, plotTop + plotHeight
	fmt.Fprintf(&svg, "<svg xmlns='http://www.w3.org/2000/svg' width='%d' height='%d' "+
		"font-family='sans-serif' font-size='12'>\n<rect width='100%%' height='100%%' fill='white'/>\n"+
		"<path d='M%d %dV%dH%d' fill='none' stroke='gray'/>\n",
		right+20, bottom+25, plotLeft, plotTop, bottom, right)
	label(plotLeft, plotTop-12, "start", "black", fmt.Sprintf("%s (%s)", g.name, g.unit))
	label(plotLeft-5, plotTop+4, "end", "black", fmt.Sprint(top))
	label(plotLeft-5, bottom+4, "end", "black", "0")
	label(right, bottom+16, "end", "black", fmt.Sprintf("%.0f minutes", duration.Minutes()))
	for i, s := range members {
		name := fmt.Sprint("m", i+1)
		if i == 0 {
			name += " (never restarted)"
		}
		label(right-40*(len(members)-1-i), plotTop-12, "end", memberColors[i], name)
		fmt.Fprintf(&svg, "<polyline fill='none' stroke='%s' points='", memberColors[i])
		for _, sample := range s {
			fmt.Fprintf(&svg, "%.0f,%.0f ", plotLeft+plotWidth*sample.at.Seconds()/duration.Seconds(),
				bottom-plotHeight*sample.value/top)
		}
		svg.WriteString("'/>\n")
	}
	return svg.String() + "</svg>\n"
}
