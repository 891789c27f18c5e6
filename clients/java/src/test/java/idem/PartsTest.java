package idem;

import static com.tngtech.archunit.core.domain.JavaClass.Predicates.resideInAPackage;
import static com.tngtech.archunit.lang.syntax.ArchRuleDefinition.noClasses;
import static com.tngtech.archunit.library.Architectures.layeredArchitecture;
import static com.tngtech.archunit.library.dependencies.SlicesRuleDefinition.slices;

import com.tngtech.archunit.core.domain.JavaClasses;
import com.tngtech.archunit.core.importer.ClassFileImporter;
import com.tngtech.archunit.core.importer.ImportOption;
import org.junit.jupiter.api.Test;

/** The layers of clients/README.md. */
class PartsTest {
    private static final String CONTAINERS = "org.springframework.kafka.listener..";
    private static final JavaClasses ALL = new ClassFileImporter()
        .withImportOption(new ImportOption.DoNotIncludeTests()).importPackages("idem");
    private static final JavaClasses PARTS = ALL.that(resideInAPackage("idem.internal.."));

    @Test
    void thePartsHaveNoCycle() {
        slices().matching("idem.internal.(*)..").should().beFreeOfCycles().check(PARTS);
    }

    @Test
    void eachPartUsesOnlyThoseBelowIt() {
        layeredArchitecture().consideringOnlyDependenciesInLayers().ensureAllClassesAreContainedInArchitecture()
            .layer("web").definedBy("idem.internal.web")
            .layer("listener").definedBy("idem.internal.listener")
            .layer("consumer").definedBy("idem.internal.consumer")
            .layer("inbox").definedBy("idem.internal.inbox")
            .layer("requests").definedBy("idem.internal.requests")
            .layer("transactions").definedBy("idem.internal.transactions")
            .layer("common").definedBy("idem.internal.common")
            .whereLayer("web").mayNotBeAccessedByAnyLayer()
            .whereLayer("listener").mayNotBeAccessedByAnyLayer()
            .whereLayer("consumer").mayOnlyBeAccessedByLayers("listener")
            .whereLayer("inbox").mayOnlyBeAccessedByLayers("listener", "consumer")
            .whereLayer("requests").mayOnlyBeAccessedByLayers("web")
            .whereLayer("transactions").mayOnlyBeAccessedByLayers("web", "listener", "consumer", "inbox", "requests")
            .check(PARTS);
    }

    @Test
    void onlyTheListenersPartKnowsContainers() {
        noClasses().that().resideOutsideOfPackage("idem.internal.listener")
            .should().dependOnClassesThat().resideInAPackage(CONTAINERS).check(ALL);
    }
}
