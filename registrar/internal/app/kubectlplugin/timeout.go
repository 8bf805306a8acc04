package kubectlplugin

import (
	"errors"
	"strconv"
	"time"
)

// requestTimeout is the value of --request-timeout. As in kubectl, a number without a unit counts seconds.
type requestTimeout time.Duration

// Set implements pflag.Value.
func (t *requestTimeout) Set(text string) error {
	if _, err := strconv.Atoi(text); err == nil {
		text += "s"
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		return errors.New("use a duration such as 30s or 2m")
	}
	*t = requestTimeout(d)
	return nil
}

// String implements pflag.Value. Help omits the default "0".
func (t *requestTimeout) String() string {
	if *t == 0 {
		return "0"
	}
	return time.Duration(*t).String()
}

// Type implements pflag.Value.
func (*requestTimeout) Type() string { return "duration" }
