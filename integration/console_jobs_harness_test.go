package integration_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
)

// maxJobClicks is the most clicks that an everyday job may take from the home page.
const maxJobClicks = 4

// screenshotsVariable names the environment variable with the directory for
// screenshots. If it is not set, none are taken.
const screenshotsVariable = "PENSTOCK_SCREENSHOTS"

// consoleLayout is a screen on which every job must work.
type consoleLayout struct {
	name          string
	width, height int64
	touch         bool
}

var consoleLayouts = []consoleLayout{{"desktop", 1280, 800, false}, {"phone", 390, 844, true}}

// consoleJob is a user doing one job in one layout. Its clicks are real mouse or touch
// events, and are counted.
type consoleJob struct {
	*browserUser
	layout consoleLayout
	clicks int
}

// doJob runs steps as a subtest in each layout, one after the other, starting at the
// home page. It signs the user in if necessary. The subtest fails if the job takes too
// many clicks, a page is wider than the screen, or the browser reports an error.
func (v *browserUser) doJob(t *testing.T, name string, steps func(t *testing.T, j *consoleJob)) {
	t.Helper()
	requireNoError(t, chromedp.Do(v.ctx)) // creates the browser context that the tabs share
	for _, layout := range consoleLayouts {
		t.Run(name+"/"+layout.name, func(t *testing.T) {
			user := *v
			ctx, closeTab := chromedp.NewContext(v.ctx) // a new tab with the same cookies
			defer closeTab()
			requireNoError(t, chromedp.Do(ctx))
			user.t, user.ctx, user.messages = t, ctx, chromedp.Console(ctx)
			j := &consoleJob{browserUser: &user, layout: layout}
			j.openHome()
			steps(t, j)
			j.assertFitsScreen()
			t.Logf("%d clicks", j.clicks)
			if j.clicks > maxJobClicks {
				t.Errorf("the job took %d clicks, want at most %d", j.clicks, maxJobClicks)
			}
			if list := j.consoleErrors(); len(list) > 0 {
				t.Errorf("browser errors:\n%s", strings.Join(list, "\n"))
			}
		})
	}
}

func (j *consoleJob) openHome() {
	j.t.Helper()
	var options []chromedp.EmulateViewportOption
	if j.layout.touch {
		options = append(options, chromedp.EmulateMobile, chromedp.EmulateTouch)
	}
	j.runActions(chromedp.EmulateViewport(j.layout.width, j.layout.height, options...), chromedp.Navigate(j.baseURL+"/"))
	if evaluate[bool](j, "!!document.getElementById('token')") {
		j.signIn("/")
	}
}

// evaluate returns the value of a JavaScript expression on the current page.
func evaluate[T any](j *consoleJob, expression string) T {
	j.t.Helper()
	value, err := chromedp.Run(j.ctx, chromedp.Evaluate[T](expression))
	requireNoError(j.t, err)
	return value
}

// findTargetScript scrolls to the first visible element that matches a selector and
// contains a text. If nothing covers it, the script stores its position in
// window.target and returns true.
const findTargetScript = `((selector, text) => {
	const x = [...document.querySelectorAll(selector)].find(x => x.checkVisibility() && !x.disabled && x.textContent.includes(text))
	if (!x || document.readyState !== 'complete' || window.leaving) return false
	x.scrollIntoView({block: 'center', inline: 'nearest'})
	const r = x.getClientRects()[0], at = [r.left + r.width / 2, r.top + r.height / 2]
	window.target = at
	return x.contains(document.elementFromPoint(...at))
})(%q, %q)`

// watchClickScript makes the page note the next click, and whether it leaves the page.
const watchClickScript = `(window.awaitsClick = true,
	addEventListener('click', () => setTimeout(() => { window.awaitsClick = false }), {once: true, capture: true}),
	navigation.onnavigate = e => { window.leaving = !e.destination.sameDocument && !new URL(e.destination.url).pathname.endsWith('.csv') && e.downloadRequest === null },
	window.target)`

// click clicks or taps the first visible element that matches selector.
func (j *consoleJob) click(selector string) {
	j.t.Helper()
	j.clickText(selector, "")
}

// clickText clicks or taps the first visible element that matches selector and contains
// text. If that opens another page, it waits for the page.
func (j *consoleJob) clickText(selector, text string) {
	j.t.Helper()
	j.waitFor(fmt.Sprintf(findTargetScript, selector, text))
	j.assertFitsScreen()
	at := evaluate[[2]float64](j, watchClickScript)
	if j.layout.touch {
		j.runActions(chromedp.TapXY(at[0], at[1]))
	} else {
		j.runActions(chromedp.MouseClickXY(at[0], at[1]))
	}
	j.clicks++
	j.waitFor("!window.awaitsClick && !window.leaving && document.readyState === 'complete'")
}

// clickNav clicks a link in the navigation.
func (j *consoleJob) clickNav(label string) {
	j.t.Helper()
	j.clickText(".nav a", label)
}

// fill replaces the value of the first visible field that matches selector. Typing is not
// a click. A date is given as 2006-01-02.
func (j *consoleJob) fill(selector, value string) {
	j.t.Helper()
	j.waitFor(fmt.Sprintf(findTargetScript, selector, ""))
	j.waitFor(fmt.Sprintf(`(x => (x.focus(), x.value = %q, x.dispatchEvent(new Event('input', {bubbles: true}))))([...document.querySelectorAll(%q)].find(x => x.checkVisibility()))`, value, selector))
}

// assertFitsScreen fails the test if the page scrolls horizontally.
func (j *consoleJob) assertFitsScreen() {
	j.t.Helper()
	j.waitFor("document.readyState === 'complete'")
	if width := evaluate[int64](j, "document.documentElement.scrollWidth"); width > j.layout.width {
		j.t.Fatalf("%s is %d pixels wide on a screen of %d", evaluate[string](j, "location.pathname"), width, j.layout.width)
	}
}

// screenshot checks the page's width. If screenshots are enabled, it also saves the whole
// page as NAME-light.png and NAME-dark.png on a desktop, or as NAME-phone.png.
func (j *consoleJob) screenshot(name string) {
	j.t.Helper()
	j.assertFitsScreen()
	dir := os.Getenv(screenshotsVariable)
	if dir == "" {
		return
	}
	requireNoError(j.t, os.MkdirAll(dir, 0o755))
	shots := [][2]string{{"dark", "dark"}, {"light", "light"}}
	if j.layout.touch {
		shots = [][2]string{{"light", "phone"}}
	}
	for _, shot := range shots {
		_, err := chromedp.Call(j.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{
			{Name: "prefers-color-scheme", Value: shot[0]}, {Name: "prefers-reduced-motion", Value: "reduce"}}})
		requireNoError(j.t, err)
		image, err := chromedp.Run(j.ctx, chromedp.FullScreenshot(100))
		requireNoError(j.t, err)
		requireNoError(j.t, os.WriteFile(filepath.Join(dir, name+"-"+shot[1]+".png"), image, 0o644))
	}
}
