package history

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"

	"quorate/tests/robustness/planted"
	"quorate/tests/robustness/raftlog"
)

const checkTimeout = 2 * time.Minute

// Counts has the faults, and the successful responses that were checked.
type Counts struct{ Faults, Operations, OldReads, Events, Notifications int }

func (c Counts) String() string {
	return fmt.Sprintf("%d faults, %d operations, %d reads of old revisions, %d events, %d progress notifications",
		c.Faults, c.Operations, c.OldReads, c.Events, c.Notifications)
}

func (c *Counts) Add(other Counts) {
	c.Faults += other.Faults
	c.Operations += other.Operations
	c.OldReads += other.OldReads
	c.Events += other.Events
	c.Notifications += other.Notifications
}

func count(reports []report.ClientReport) (c Counts) {
	for _, r := range reports {
		for _, operation := range r.KeyValue {
			if operation.Output.(model.MaybeEtcdResponse).Error != "" {
				continue
			}
			c.Operations++
			if read := operation.Input.(model.EtcdRequest).Range; read != nil && read.Revision != 0 {
				c.OldReads++
			}
		}
		c.Events += r.WatchEventCount()
		for _, watch := range r.Watch {
			for _, response := range watch.Responses {
				if response.IsProgressNotify {
					c.Notifications++
				}
			}
		}
	}
	return c
}

func (c Counts) checkCoverage() error {
	if min(c.Operations, c.OldReads, c.Events, c.Notifications) == 0 {
		return fmt.Errorf("a check had no input: %v", c)
	}
	return nil
}

func check(config Config, reports []report.ClientReport, dataDirectories []string) error {
	logger, err := zap.NewDevelopment(zap.AddStacktrace(zap.PanicLevel))
	if err != nil {
		return err
	}
	persisted, err := raftlog.Requests(dataDirectories)
	if err == nil {
		pattern, _ := config.Setup.traffic()
		options := validate.Config{ExpectRevisionUnique: pattern.ExpectUniqueRevision()}
		result := validate.ValidateAndReturnVisualize(logger, options, reports, persisted, checkTimeout)
		if err = evaluate(result, config.Setup.Bug); err != nil && result.Linearization.Status == validate.Failure {
			path := filepath.Join(config.Directory, "history.html")
			err = errors.Join(err, porcupine.VisualizePath(result.Linearization.Model, result.Linearization.Info, path))
		}
	}
	if err != nil {
		return errors.Join(err, save(filepath.Join(config.Directory, "report"), reports, dataDirectories))
	}
	return nil
}

// evaluate requires a success of each check, or else the failure that the planted bug causes.
// The result's own Error is nil for a check that did not run.
func evaluate(result validate.RobustnessResult, bug planted.Bug) error {
	linearizable := result.Linearization.Status == validate.Success
	var expected bool
	switch bug {
	case planted.StaleRead:
		expected = result.Linearization.Status == validate.Failure
	case planted.DroppedEvent:
		expected = linearizable && result.Watch.Status == validate.Failure && strings.HasPrefix(result.Watch.Message, "broke Reliable")
	default:
		expected = linearizable && result.Watch.Status == validate.Success && result.Serializable.Status == validate.Success
	}
	if expected {
		return nil
	}
	return fmt.Errorf("assumptions: %s; linearizability: %s; watches: %s; old reads: %s",
		describe(result.Assumptions), describe(result.Linearization.Result), describe(result.Watch), describe(result.Serializable))
}

func describe(result validate.Result) string {
	if result.Status == validate.Unknown {
		return "not checked"
	}
	return result.String()
}

// save writes a report in the layout of etcd's.
func save(directory string, reports []report.ClientReport, dataDirectories []string) error {
	servers := map[string]string{}
	for _, data := range dataDirectories {
		servers[filepath.Base(data)] = data
	}
	saved, err := report.NewTestReport(zap.NewNop(), directory, servers, nil)
	if err != nil {
		return err
	}
	saved.SetClientReports(reports)
	return saved.SaveEtcdData()
}
